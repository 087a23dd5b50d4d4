# What the tests reach.
tenure_case(all LONG 1)
