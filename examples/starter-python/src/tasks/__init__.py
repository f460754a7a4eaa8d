"""A task list with an HTTP API."""
