"""The app's configuration, which Django finds by itself."""

from django.apps import AppConfig
from django.utils.module_loading import autodiscover_modules


class RafkaJobsConfig(AppConfig):  # type: ignore[misc]
    name = "rafka.jobs.django"
    label = "rafka_jobs"

    def ready(self) -> None:
        """Import each app's `tasks.py`. A worker runs only the tasks that it has imported, whatever a record names."""
        autodiscover_modules("tasks")
