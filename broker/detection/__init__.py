"""How a broker shows that it is alive, and notices that other nodes are gone."""
