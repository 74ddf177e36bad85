# Tests of the Helm chart, and of the fields of its objects.
kv_python_test(chart chart chart_test.py)
kv_python_test(fields chart fields_test.py)
# Both may build helm first, so they do not run at the same time.
set_tests_properties(chart fields PROPERTIES RESOURCE_LOCK helm)
