.PHONY: store-agreement
store-agreement: ## compare Open, Verify and Repair on 100,000 crash images and damaged directories each (CASES=n)
	GOGC=800 AGREEMENT_CASES=$(or $(CASES),100000) $(GO) test -count=1 -timeout 60m -v -run '^TestAgreement' \
		./jsonlstore/internal/blackbox
