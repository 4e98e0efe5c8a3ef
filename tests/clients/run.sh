#!/bin/sh
# Tests the Java and Python clients, and two clients generated from the OpenAPI document, against a demo.
# Also runs the conformance suite, which starts its own service.
set -eu
cd "$(dirname "$0")/../.."
. tests/support/lib.sh

tools=$PWD/target/clients
venv=$tools/venv
export DEDUP_DEMO="$tools/demo.json"

test_java() (
    out=$tools/java
    rm -rf "$out"
    cd shared/client-java
    quietly 400 sh build.sh "$out"
    quietly 600 sh maven.sh --batch-mode -Pintegration verify
    echo 'Java client: OK'
)

test_python() (
    mysql_install
    cd shared/client-python
    # Test the installed package, as users get it, instead of the source directory.
    quietly 120 "$venv/bin/pip" install --no-deps --no-build-isolation --force-reinstall .
    quietly 300 "$venv/bin/mypy" --cache-dir "$tools/mypy"
    quietly 120 "$venv/bin/ruff" check --no-cache . ../../tests/clients
    quietly 120 "$venv/bin/ruff" format --no-cache --check . ../../tests/clients
    within 900 "$venv/bin/python" -m pytest -q -p no:cacheprovider --junit-xml "$tools/pytest.xml"
    grep -o '<skipped [^>]*' "$tools/pytest.xml" | sed 's/.*message="\([^"]*\).*/\1/' |
        while read -r reason; do skip "pytest: $reason"; done
)

test_conformance() {
    selection='test_'
    if has javac; then
        quietly 120 javac --release 17 -Xlint:all -Werror -cp "$tools/java/dedup-client.jar" -d "$tools/java/adapter" \
            tests/clients/conformance/adapters/java/*.java
        quietly 600 sh shared/client-java/maven.sh --batch-mode -f "$PWD/tests/jvm/pom.xml" \
            -pl :dedup-conformance-spring -am -DskipTests package
    else
        skip 'Java and Spring conformance: javac is not installed'
        selection='not java- and not spring-'
    fi
    if use_node && use_go; then
        build_typescript_client
        quietly 400 go build -C tests/clients/conformance/adapters/go -buildvcs=false -o "$tools/go-adapter" .
    else
        skip 'TypeScript and Go conformance: Node.js or Go could not be installed'
        selection="$selection and not typescript- and not go-"
    fi
    within 900 "$venv/bin/python" -m pytest -q -p no:cacheprovider tests/clients/conformance -k "$selection"
}

test_generated_python() {
    quietly 120 env PATH="$venv/bin:$PATH" openapi-python-client generate \
        --path "$tools/openapi.json" --output-path "$tools/generated" --meta none --overwrite
    quietly 120 env PYTHONPATH="$tools" "$venv/bin/python" tests/clients/generated/use.py "$url"
    echo 'generated Python client: OK'
}

test_generated_typescript() (
    mkdir -p "$tools/typescript"
    cp tests/clients/generated/use.ts "$tools/typescript"
    cd "$tools/typescript"
    quietly 120 "$tools/node_modules/.bin/openapi-ts" --input "$tools/openapi.json" --output generated \
        --client @hey-api/client-fetch
    quietly 120 "$tools/node_modules/.bin/tsc" --strict --target es2022 --lib es2022,dom,dom.iterable \
        --module nodenext --skipLibCheck --outDir js use.ts
    quietly 120 node js/use.js "$url"
    echo 'generated TypeScript client: OK'
)

mkdir -p "$tools"
apt_install clients
within 60 "$DEDUP_BIN" openapi >"$tools/openapi.json"
start_demo "$DEDUP_DEMO" --no-traffic --instances 1
url=$(grep -o 'http://[0-9.:]*' "$DEDUP_DEMO" | head -n 1)

if has javac; then
    test_java
else
    skip 'Java client: javac is not installed'
fi
# Rebuild the virtual environment when the requirements change.
cmp -s tests/clients/requirements.txt "$tools/requirements.txt" || rm -rf "$venv"
cp tests/clients/requirements.txt "$tools"
if pip_install "$venv" -r tests/clients/requirements.txt; then
    test_python
    test_conformance
else
    skip 'Python client and conformance suite: their dependencies could not be installed'
fi
if pip_install "$venv" -r tests/clients/requirements.txt openapi-python-client==0.29.1; then
    test_generated_python
else
    skip 'openapi-python-client could not be installed'
fi
if npm_install "$tools" @hey-api/openapi-ts@0.99.0 typescript@5.9.3; then
    test_generated_typescript
else
    skip '@hey-api/openapi-ts could not be installed'
fi
