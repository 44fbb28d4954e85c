from moot.lab import Run, State, Verdict, checker


@checker
def one_leader(run: Run, *, overlap: float = 1.0) -> Verdict:
    """Two members never lead for longer than `overlap` seconds."""

    def split_brain(state: State) -> str | None:
        leaders = [member for member, role in state.values("role").items() if role == "leader"]
        return f"{' and '.join(leaders)} both lead" if len(leaders) > 1 else None

    return run.never(split_brain, longer_than=overlap)
