"""A Django app with a backend for `django.tasks`, and the migration that creates its outbox."""
