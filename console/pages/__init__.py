"""One module for each part of the site. `ROUTES` has its addresses."""
