"""The helpers of the Python tests. tests/README.md explains how to write a test."""
