task_queues = {"celery": {}, "mail": {}, "video": {}}
task_routes = (
    {"guide.configuration.routed": {"queue": "mail"}, "guide.configuration.video_*": "video"},
    "guide.configuration.route_by_argument",
)
task_annotations = {"guide.configuration.annotated": {"max_retries": 9}}
imports = ("guide.imported",)
worker_concurrency = 1  # With two processes, Celery may overwrite the result of a retry with the state RETRY.
broker_connection_retry_on_startup = True
shop_currency = "EUR"
