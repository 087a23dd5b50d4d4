"""What a holder may assume about its leases. State machines without I/O."""
