#!/bin/sh
# Tests the installed Python client against two regions. Arguments go to pytest.
set -eu
cd "$(dirname "$0")/../../.."
. tests/support/lib.sh

apt_install test
use_python || skip_suite 'the Python packages could not be installed'
mysql_install
make_work_dir

cd shared/client-python
# Compile the imported modules once. With an empty cache, every pytest process would compile them all.
when_changed "$PYTHONPYCACHEPREFIX/.python-client" "$(cksum <../../tests/support/requirements.txt)" \
    quietly 900 pytest -p no:cacheprovider --collect-only
# Several processes overlap the tests that wait for leases. conftest.py assigns the groups.
within 1800 python -m testkit regions -- \
    pytest -q -p no:cacheprovider -n 3 --dist loadgroup --durations 10 \
    --basetemp "$work/pytest" --junit-xml "$work/pytest.xml" "$@"
grep -o '<skipped [^>]*' "$work/pytest.xml" | sed 's/.*message="\([^"]*\).*/\1/' |
    while read -r reason; do skip "pytest: $reason"; done
