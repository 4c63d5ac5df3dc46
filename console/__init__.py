"""`klamm console`: web pages that show a cluster live, and let people work with it.

The console is a process of its own. It uses the client, so its users may do what their permissions allow. `watch/`
follows the cluster and says what happens; `pages/` has one module for each part of the site.
"""
