"""The workers that renew and release: keepers, locks, teardowns and shutdown."""
