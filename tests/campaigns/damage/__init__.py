"""`make damage`: damages the files of real brokers at random, and checks that no acknowledged record is lost."""
