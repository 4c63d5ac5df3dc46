"""The settings of a node: how they are declared, read from a properties file and checked."""
