"""`make holes`: opens each hole of README.md in a copy of the package, to see that its test fails."""
