"""Faults that all campaigns can use, the plan that a seed draws from them, and the threads that inject them."""
