"""The helpers of the Python tests. tests/README.md lists the main ones."""
