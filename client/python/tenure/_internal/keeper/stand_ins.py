"""A lock that 0.14.0 has pickled names this class, and the next release must load such a pickle."""


class StandIns:
    """Its state is not used."""
