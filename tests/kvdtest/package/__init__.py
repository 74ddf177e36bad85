"""The helpers of the tests that install a release."""
