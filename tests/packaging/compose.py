"""What infra/compose/compose.yaml says: `check` judges it, `command SERVICE` prints a service's command, an argument a line."""

import sys
from pathlib import Path

import compose_spec
import yaml

FILE = Path(__file__).parents[2] / "infra/compose/compose.yaml"


def mistakes(text):
    whole = yaml.safe_load(text)
    try:
        # With the merges already made: they are of YAML, not of the specification.
        compose_spec.PyCompose.from_yaml(yaml.safe_dump(whole)).validate()
    except ValueError as error:
        yield str(error)
        return
    services, volumes, used = whole["services"], whole["volumes"], set()
    for name, service in services.items():
        for other in service.get("depends_on", {}):
            if other not in services:
                yield f"{name} depends on {other}, which is no service"
        for volume in service.get("volumes", []):
            source = volume.split(":")[0]
            used.add(source)
            if not ((FILE.parent / source).exists() if source.startswith(".") else source in volumes):
                yield f"{name} takes {source}, which is not there"
    for volume in volumes.keys() - used:
        yield f"nobody takes the volume {volume}"


if sys.argv[1] == "check":
    found = list(mistakes(FILE.read_text()))
    sys.exit("\n".join(found) or None)
else:
    print("\n".join(yaml.safe_load(FILE.read_text())["services"][sys.argv[2]].get("command", [])))
