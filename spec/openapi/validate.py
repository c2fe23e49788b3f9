"""Usage: validate.py DOCUMENT RESPONSES

Validates recorded responses against an OpenAPI document. Prints a line for each mismatch, and for each operation with a
JSON response that was never recorded.
"""

import json
import re
import sys

import jsonschema_rs


def find_operation(document, method, path):
    """Returns the path template that matches. A literal segment wins, and the last parameter may contain slashes."""
    for last in ("[^/]+", ".+"):
        for template in sorted(document["paths"], key=lambda template: (template.count("{"), -len(template))):
            pattern = re.sub(r"\{\w+\}", "[^/]+", re.sub(r"\{\w+\}$", last, template))
            if method in document["paths"][template] and re.fullmatch(pattern, path):
                return template
    raise LookupError(f"the document has no operation for {method} {path}")


def mismatches(document, operation, response):
    status = str(response["status"])
    described = operation["responses"].get(status if response["status"] < 400 else "default")
    if described is None:
        yield f"status {status} is not described"
    elif response["type"] not in described.get("content", {"": None}):
        yield f"the media type '{response['type']}' is not described"
    elif response["type"].endswith("json"):
        schema = {**described["content"][response["type"]]["schema"], "components": document["components"]}
        for error in jsonschema_rs.Draft202012Validator(schema).iter_errors(json.loads(response["body"])):
            yield f"at {error.instance_path}: {error.message[:300]}"


def main(document_path, responses_path):
    with open(document_path, encoding="utf-8") as file:
        document = json.load(file)
    with open(responses_path, encoding="utf-8") as file:
        responses = json.load(file)
    recorded = set()
    for response in responses:
        method = response["method"].lower()
        template = find_operation(document, method, response["path"])
        if response["status"] < 400:
            recorded.add((method, template))
        for mismatch in mismatches(document, document["paths"][template][method], response):
            print(f"{response['method']} {response['path']}: {mismatch}")
    for template, operations in document["paths"].items():
        for method, operation in operations.items():
            has_json = "application/json" in operation["responses"].get("200", {}).get("content", {})
            if has_json and (method, template) not in recorded:
                print(f"{method.upper()} {template}: add a call to spec/support/api_tour.lua")


if __name__ == "__main__":
    main(*sys.argv[1:])
