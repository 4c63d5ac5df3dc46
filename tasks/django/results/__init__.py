"""The optional app that stores the results of tasks in the database."""
