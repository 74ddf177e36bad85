# Tests of the alerts, the dashboard and docs/metrics.md. A sanitizer would find nothing in the rules.
if(NOT KVD_SANITIZE)
  kv_python_test(monitoring_rules e2e rules_test.py -v)
endif()
kv_python_test(monitoring_scrape e2e scrape_test.py -v)
kv_python_test(monitoring_reference e2e reference_test.py -v)
