"""Which flags of one lease can hold together, as `tenure/_internal/keeper/README.md` lists them."""

# Whenever the loop is idle, and in `on_lost`, each name on the left needs all those on the right.
NEEDS = {
    "_is_inherited": ("has_no_token",),
    "_may_have_ticket": ("has_no_token", "_is_fair"),
    "_is_refused": ("has_no_token", "is_ending"),
    "is_loss_noticed": ("has_token", "_is_loss_reported"),
    "_is_loss_reported": ("has_token",),
    "is_told": ("has_token",),
    "_is_in_callback": ("is_told", "_is_loss_reported"),
    "is_written_off": ("is_told", "is_no_block"),
    "_is_awaited": ("is_told", "is_no_block"),
    "_is_replaced": ("is_told", "is_no_block"),
    "awaits_exit": ("is_block",),
    "is_chosen": ("has_token", "is_ending"),
    "has_stand_ins": ("has_token", "is_ending"),
    "is_covered": ("has_stand_ins", "admits_several"),
    "_is_release_repeated": ("is_ending",),
    "_is_settled": ("is_ending",),
    "stands_in": ("has_token", "is_not_ending"),
    "is_release_handed_over": ("is_ending",),
}


def check_flags(row):
    """`row` is an `Acquisition`."""
    facts = {
        "has_token": row.token, "has_no_token": not row.token,
        "is_block": row.caller.is_block, "is_no_block": not row.caller.is_block,
        "admits_several": row.spec.admits_several(),
        "is_not_ending": not row.is_ending, "stands_in": row in row.stand_ins.places,
        "is_release_handed_over": row.release_end_ns,
    }

    def is_set(name):
        return facts[name] if name in facts else getattr(row, name)

    for flag in filter(is_set, NEEDS):
        for needed in NEEDS[flag]:
            assert is_set(needed), f"the lease of {row.owner} has {flag} without {needed}"
