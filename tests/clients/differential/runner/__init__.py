"""Generates set-ups, sends one script of events to each with and without dedup, and compares the results."""
