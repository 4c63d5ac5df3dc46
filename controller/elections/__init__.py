"""Elections for which the metadata are not enough: the active controller goes by what the brokers tell it. Pure."""
