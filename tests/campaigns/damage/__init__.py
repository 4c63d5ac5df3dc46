"""The damage campaign: the files of brokers are damaged at random, and no acknowledged record may be lost."""
