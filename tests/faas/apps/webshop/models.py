from django.db import models


class Note(models.Model):
    topic = models.TextField()
    text = models.TextField()


def notes(topic):
    return list(Note.objects.filter(topic=topic).order_by("pk").values_list("text", flat=True))
