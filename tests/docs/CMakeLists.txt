# Tests of the pages. A sanitizer would find nothing in them.
if(NOT KVD_SANITIZE)
  foreach(test chart_values commands links)
    kv_python_test(docs_${test} e2e ${test}_test.py -v)
  endforeach()
endif()
