"""The helpers and the values of the tests of the Helm chart."""
