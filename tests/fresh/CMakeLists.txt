# The README's commands on a new Debian.
tenure_case(bookworm LONG 1)
tenure_case(trixie LONG 1)
tenure_case(testing LONG 1)
