tenure_search(losses SOURCES table.c LIBS fsm)
