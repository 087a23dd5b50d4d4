"""docs/python-api.md names all that is public, and the package carries the project's licence."""

import re
from pathlib import Path

import pytest

import tenure
import tenure.aio
import tenure.testing

pytestmark = pytest.mark.pure

ROOT = Path(__file__).resolve().parents[3]


def test_the_reference_has_every_public_name():
    names = {*tenure.__all__, *tenure.aio.__all__, *tenure.testing.__all__}
    for name in tenure.aio.__all__:
        names.update(member for member in vars(getattr(tenure, name)) if member[0] != "_")
    assert names - set(re.findall(r"\w+", (ROOT / "docs/python-api.md").read_text())) == set()


def test_the_package_has_the_licence_of_the_project():
    assert (ROOT / "client/python/LICENSE").read_bytes() == (ROOT / "LICENSE").read_bytes()
