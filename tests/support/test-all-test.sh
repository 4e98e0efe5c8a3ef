#!/bin/sh
# Tests how `make test-all` resumes, in a repository of its own with three small suites.
set -eu
cd "$(dirname "$0")/../.."
. tests/support/lib.sh

make_work_dir
mkdir -p "$work/repository/tests/support"
for script in lib run run-suite test-all; do cp "tests/support/$script.sh" "$work/repository/tests/support"; done
cd "$work/repository"

cat >tests/support/suites.sh <<'END'
look_up() { minutes=1 command="sh suite.sh $1"; }
END
cat >tests/support/groups.sh <<'END'
for group; do case $group in lints) echo a ;; ci-concurrent) echo b ;; faults) echo c ;; tests) printf 'b\nc\n' ;; esac; done
END
# A test scripts a suite's behaviour in ../NAME.sh.
cat >suite.sh <<'END'
printf %s "$1" >>../ran
. tests/support/lib.sh
[ ! -e "../$1.sh" ] || . "../$1.sh"
END
echo /target >.gitignore
git init --quiet .
commit() { git add --all && git -c user.name=test -c user.email=test@localhost commit --quiet --allow-empty --message test; }

# expect SITUATION SUITES STATUS: runs all suites, and compares the ones that ran and the exit status.
expect() {
    : >../ran
    status=0
    CI='' sh tests/support/test-all.sh >../output 2>&1 || status=$?
    [ "$(cat ../ran) $status" = "$2 $3" ] || { cat ../output && fail "$1: expected '$2 $3', got '$(cat ../ran) $status'"; }
}

commit
echo 'exit 1' >../b.sh
expect 'a failure does not stop later suites' abc 1
rm ../b.sh
expect 'only the failed suite runs again' b 0
table=$(sed -n '/^=== All suites/,$p' ../output | sed -E 's/ +[0-9]+ s +[0-9]+ s CPU//' | paste -sd '|')
[ "$table" = '=== All suites|PASS  a  (earlier run)|PASS  b|PASS  c  (earlier run)|suites: 3 passed, 0 failed, 0 skipped' ] ||
    fail "wrong table: $table"
expect 'nothing is left' '' 0

touch new-file
expect 'the tree has changes' abc 0
expect 'the tree still has changes' abc 0
rm new-file
expect 'a pass with changes does not count for the commit' abc 0

commit
echo 'skip "a tool is missing"' >../a.sh
echo 'touch new-file' >../c.sh
expect 'the commit is new' abc 0
rm ../a.sh ../c.sh new-file
expect 'a skipped check and a change during a suite are no passes' ac 0
echo 'PASS: make test-all resumes'
