"""The helpers of the tests on a real Kubernetes cluster."""
