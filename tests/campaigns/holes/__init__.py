"""Reopens each security hole of README.md in a copy of the package, and checks that its test fails."""
