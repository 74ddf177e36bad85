# Tests with client libraries of etcd, with kube-apiserver, and of the examples for kvd.v1.
kv_python_test(compat_kubernetes compat kubernetes.py)
foreach(language go python node)
  kv_python_test(compat_${language} compat compat.py ${language})
endforeach()
foreach(language cpp python go)
  kv_python_test(example_${language} compat examples.py ${language})
endforeach()
