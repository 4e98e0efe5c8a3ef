"""A small application that stores orders, in each framework. Only `integration` knows about dedup."""
