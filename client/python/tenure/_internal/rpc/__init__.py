"""Calls and watches: connections, retries, and the two runtimes that wait for them."""
