# Which tests make test runs (PART=quick), and which it leaves to make test-long (PART=long). A test chooses with a
# line directly above its func:
#
#   //test:long    it takes more than about a second. bin/test-results.jsonl has the times.
#   //test:quick   it belongs to the sample of postgres or of PROCESSES, where a test without a mark is long.
#
# The marked names are a -run for one part and a -skip for the other, so every test is in exactly one of them. A mark
# thus also applies to a test of the same name in another package.

marked = "^($$(grep -rhx -A 1 --include='*_test.go' --exclude-dir=bin '//test:$(1)' . | \
	sed -n 's/^func \(Test[[:alnum:]_]*\).*/\1/p' | paste -s -d '|' -))\$$"

BY_LONG_quick   := -skip $(call marked,long)
BY_LONG_long    := -run $(call marked,long)
BY_SAMPLE_quick := -run $(call marked,quick)
BY_SAMPLE_long  := -skip $(call marked,quick)

# The packages that have a long test. The others would be linked for nothing.
PACKAGES_long := { names=$(call marked,long); $(GO) list -f '{{.ImportPath}} {{.Dir}}' $(PACKAGES) | \
	while read -r package dir; do \
		! grep -hos '^func Test[[:alnum:]_]*' "$$dir"/*_test.go | cut -c 6- | grep -qE "$$names" || echo $$package; \
	done; }
