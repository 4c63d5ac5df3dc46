"""`make holes`: opens each hole of docs/security.md in a copy of the package, to see that its test fails."""
