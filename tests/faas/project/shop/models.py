from django.db import models
from django.dispatch import receiver

from shop.kinds import EVENTS, MISSING, Card, Declined, Money, State


class Order(models.Model):
    cents = models.IntegerField(unique=True)

    def __str__(self):
        return f"{self.pk}: {self.cents}"

    def facts(self):
        return {"state": State.PAID, "total": Money(self.cents), "coupon": MISSING, "gateway": Card.shared()}

    def charge(self):
        raise Declined(self.cents, State.OPEN)


@receiver(models.signals.post_save, sender=Order)
def on_save(instance, **_):
    EVENTS.append(f"saved {instance.cents}")
