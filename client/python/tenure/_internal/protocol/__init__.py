"""Messages of the local API and the rules for their values. No I/O."""
