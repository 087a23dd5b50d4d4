# The checker of histories, on its own and on real clusters.
tenure_case(self LABELS pure SHORT 300 LONG 5000 TIMEOUT 1200)
tenure_case(real LABELS real SHORT 5 LONG 60 TIMEOUT 300)
tenure_case(skewed LABELS real SHORT 5 LONG 600 TIMEOUT 1200)
