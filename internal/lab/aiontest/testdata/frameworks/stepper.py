"""Runs steps under the control of frameworks_test.go."""

import sys


def serve(steps, disconnect):
    """Runs a step for each line of the input, and prints one line with its name and its result.

    The test may replace the primary between two steps, so no session outlives its step.
    """
    for name, step in steps:
        if not sys.stdin.readline():
            return
        try:
            result = f"ok {step()}"
        except Exception as error:
            result = f"FAILED {type(error).__name__}: {error}"
        disconnect()
        print(f"{name}: {result}".replace("\n", " "), flush=True)
