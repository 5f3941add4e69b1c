"""Lints the chart, and renders it for each profile: `render.py CHART FOLDER` writes FOLDER/PROFILE.yaml."""

import json
import pathlib
import shutil
import sys
import tempfile

from helm_python import Chart, lint, values_from_yaml

PROFILES = {"observe": "values.yaml"} | {name: f"values-{name}.yaml" for name in ["steer", "dpu", "dpu-host"]}
# What goes with any profile, by its template.
OTHERS = {
    "monitoring": {
        "monitoring": dict.fromkeys(["enableServiceMonitor", "enablePrometheusRule", "enableDashboard"], True)
    },
    "network-policy": {"networkPolicy": {"enabled": True}},
}


def merged(one, other):
    if not (isinstance(one, dict) and isinstance(other, dict)):
        return other
    return one | {key: merged(one.get(key), value) for key, value in other.items()}


def manifest(folder, values, part=""):
    # Rendering leaves out of a loaded chart what the values switch off.
    rendered = Chart.load(folder).render(values=values, name="neighsteer", namespace="ovn-kubernetes")
    texts = [text.strip() for path, text in sorted(rendered.items()) if text.strip() and path.endswith(part)]
    return "\n---\n".join(texts) + "\n"


def fails(call):
    try:
        call()
    except Exception:
        return True
    return False


def check_as_subchart(folder, profiles):
    """An umbrella chart makes the same objects. It has `global` and `tags` at its top, the rest under `neighsteer`."""
    dependency = {"name": "neighsteer", "version": "*", "tags": ["neighsteer"]}
    chart = {"apiVersion": "v2", "name": "umbrella", "version": "1.0.0", "dependencies": [dependency]}
    own = {"tags": {"neighsteer": True}, "global": {"image": {"repository": "other"}, "imagePullSecretName": ""}}
    with tempfile.TemporaryDirectory() as umbrella:
        shutil.copytree(folder, pathlib.Path(umbrella, "charts/neighsteer"))
        pathlib.Path(umbrella, "Chart.yaml").write_text(json.dumps(chart))
        pathlib.Path(umbrella, "values.yaml").write_text(json.dumps(own))
        for name, values in profiles.items():
            rest = dict(values)
            top = {key: rest.pop(key, {}) for key in ["global", "tags"]}
            if manifest(umbrella, top | {"neighsteer": rest}) != manifest(folder, values):
                sys.exit(f"{name}: as a subchart, the chart makes other objects")
        if manifest(umbrella, {"tags": {"neighsteer": False}}).strip():
            sys.exit("the umbrella's tag does not switch the chart off")
        if "- name: pull" not in manifest(umbrella, {"global": {"imagePullSecretName": "pull"}}):
            sys.exit("the umbrella's imagePullSecretName does not reach the agents")


def main(folder, to):
    found = lint(folder)
    problems = [it for it in found["messages"] if it["severity"] not in ("INFO", 0, 1)]
    if problems:
        sys.exit(json.dumps(problems, indent=1))
    profiles = {name: values_from_yaml(pathlib.Path(folder, file).read_text()) for name, file in PROFILES.items()}
    profiles["remove"] = merged(profiles["steer"], {"global": {"neighsteer": {"remove": True}}})
    for name, values in (profiles | OTHERS).items():
        # Whoever applies one of these keeps the agents as they are.
        part = f"/{name}.yaml" if name in OTHERS else ""
        pathlib.Path(to, f"{name}.yaml").write_text(manifest(folder, values, part))
    check_as_subchart(folder, profiles | OTHERS | {"no values": {}})
    chart = Chart.load(folder)
    wrongs = [{"global": {"neighsteer": {"localPort": 0}}}, {"monitoring": {"enable": True}}, {"networkPolicy": {"from": []}}]
    wrongs.append({"neighsteer-node": {"updateStrategie": "OnDelete"}})
    wrongs.append({"global": {"image": {"pullPolicy": "Sometimes"}}})
    wrongs += [{"updateStrategy": "OnDelete"}, {"global": {"neighsteer": {"metricsFrom": ["banana"]}}}]
    wrongs += [{"global": {"neighsteer": {"settings": it}}} for it in [{"mirrror": "all"}, {"node-bindings": "all"}]]
    for wrong in wrongs:
        if not fails(lambda: chart.validate_schema(merged(chart.values, wrong))):
            sys.exit(f"the schema takes {wrong}")
    if not fails(lambda: manifest(folder, {"neighsteer-node": {"settings": {"disable-udn-arp-ndp-flood": True}}})):
        sys.exit("the chart takes one gate without the other")
    image = {"repository": "registry/agent", "tag": "1", "pullPolicy": "Never"}
    text = manifest(folder, {"global": {"image": image, "neighsteer": {"image": {"tag": "2"}}}})
    if "image: registry/agent:2" not in text or "imagePullPolicy: Never" not in text:
        sys.exit("global.image, with global.neighsteer.image over it, does not reach the agents")
    # No profile has it.
    rendered = chart.render(values={"global": {"neighsteer": {"metricsFrom": ["10.0.0.7/32"]}}})
    if 'metrics-from = ["10.0.0.7/32"]' not in "".join(rendered.values()):
        sys.exit("metricsFrom does not reach the agents")


main(*sys.argv[1:])
