"""The formats of the small files and of the folders' names."""
