"""The cluster under test, and the network, disks, clocks and certificates that it runs with."""
