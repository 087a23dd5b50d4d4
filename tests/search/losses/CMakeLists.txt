# The search through a restore or a recovery.
tenure_search(losses SOURCES table.c LIBS fsm)
