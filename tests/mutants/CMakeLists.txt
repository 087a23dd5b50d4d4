# Planted bugs.
tenure_case(all LONG 1)
