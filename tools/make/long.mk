# Which tests make test runs (PART=quick), and which it leaves to make test-long (PART=long). Each list is a -run for
# one part and a -skip for the other, so every test is in one of them. bin/test-results.jsonl has the times.

# Most packages leave out only these tests, which each take over about five seconds of processor time.
LONG := TestSwapNodes TestStalledNodeMakesWay TestSnapshotsBehaveAsInTheProduct TestNoFlapping TestAilingDatabases \
	TestLiveness TestScript TestFailedPromotionsBackOff TestHandoverDuringClose TestOperator TestPriority \
	TestTimingChangesWithoutElections TestVoterThatMissedNewMembersElects TestTimingTooLong TestMinimiseRun \
	TestSharedFaultDoesNotRotateThePrimary TestBriefPrimaciesBackOff TestFailoverPrefersAReadyNode \
	TestNodeThatIsBeingRemovedIsTheLastChoice TestStoreBreaksAtEveryCall TestExclusivePreVotesBlockNoElection \
	TestWriteSetsLoseNoWrite TestModelOfCopies TestFeedGivesEveryRecordOnce TestCanonicalUnderMutation \
	TestTailDuringWrites TestCompactionFreesADiskThatTheLogHasFilled TestBackupOfALogThatChanges \
	TestProgramCrashesAtEveryOperationWithParts TestCheckTriesPostgres TestSetupMakesACluster

# Where nearly every test starts servers or nodes, only a sample is quick.
# postgres, which also runs all its tests that need no server:
SAMPLE_TESTS := TestFailover TestHandover TestGuard TestRewindAfterTwoFailovers
# aiondb and internal/lab/aiontest. The sample of the second has no linked server, which needs the C library compiled:
SAMPLE_TESTS += TestAdoptionAndRelease TestGateTerminatesTLS TestClientsAtTheGate TestFailoverLocksNobodyOut \
	TestRefusedSettings TestEnvironmentOfTheServer TestNoAnswerWithoutAQuorum TestNoAnswerWithoutALease \
	TestRoundsBeginAfterTheCall TestSwitchoverLetsTransactionsEnd TestCheckpointsAndCopies TestServerWithOldData \
	TestDroppedColumnSurvives TestRollbackToSavepointSurvives TestNoFailoverMovesASequence \
	TestPromotionNeedsOnlyTheTail TestWayOutAloneSavesADroppedColumnUnderLoad \
	TestAionDBDemo TestFormerPrimaryIsNotReleased
# internal/lab/e2e:
SAMPLE_TESTS += TestTrial TestAccess TestKillAnyNodeAtAnyMoment TestPausedPrimaryIsReplaced TestFailedNodeExits \
	TestBackup TestPostgres

space := $() $()
any    = ($(subst $(space),|,$(strip $(1))))

BY_LONG_quick   := -skip '^$(call any,$(LONG))$$'
BY_LONG_long    := -run '^$(call any,$(LONG))$$'
BY_SAMPLE_quick := -run '^$(call any,$(SAMPLE_TESTS))$$'
BY_SAMPLE_long  := -skip '^$(call any,$(SAMPLE_TESTS))$$'

# The packages that have a long test. The others would be linked for nothing.
PACKAGES_long := $(GO) list -f '{{.ImportPath}} {{.Dir}}' work | while read -r package dir; do \
	! grep -qsE '^func $(call any,$(LONG))[(]' "$$dir"/*_test.go || echo $$package; done
