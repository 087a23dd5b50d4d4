"""Checks the Compose files by reading them, since a machine has only one version of Compose."""
import pathlib

import pytest

from harness import Skip, check

ROOT = pathlib.Path(__file__).resolve().parents[2]
BASE = ROOT / "docker-compose.yml"


def services_of(*paths):
    try:
        import yaml
    except ImportError as error:
        raise Skip("no PyYAML; `scripts/setup` installs it") from error
    services = {}
    for path in paths:
        for name, service in yaml.safe_load(path.read_text(encoding="utf-8"))["services"].items():
            before = services.get(name, {})
            needs = {**before.get("depends_on", {}), **service.get("depends_on", {})}
            services[name] = {**before, **service, "depends_on": needs}
    return services


def waits_for(services, name, other):
    return name == other or any(waits_for(services, needed, other)
                                for needed in services[name]["depends_on"])


@pytest.mark.pure
def case_files():
    """With each overlay, one service builds the image, and all others start after that one."""
    overlays = sorted([*ROOT.glob("deploy/compose/*.yml"), *ROOT.glob("deploy/*/compose.yml")])
    for overlay in [BASE, *overlays]:
        services = services_of(BASE, overlay)
        builders = [name for name, service in services.items() if "build" in service]
        check(len(builders) == 1, f"{overlay}: the image is built by {builders}")
        for name in services:
            check(waits_for(services, name, builders[0]), f"{overlay}: {name} may lack the image")
    return f"{len(overlays)} overlays"
