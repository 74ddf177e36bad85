# Checks for the public API in kvd/, which tests/system/docs/protos_test.py runs.
version: v2
lint:
  use: [BASIC]
  ignore: [etcd, grpc, internal, otlp]
breaking:
  use: [FILE]
  # 0.3.0 had no language options. Remove these exceptions once it is no longer the last release.
  except:
    - FILE_SAME_CSHARP_NAMESPACE
    - FILE_SAME_GO_PACKAGE
    - FILE_SAME_JAVA_MULTIPLE_FILES
    - FILE_SAME_JAVA_OUTER_CLASSNAME
    - FILE_SAME_JAVA_PACKAGE
    - FILE_SAME_OBJC_CLASS_PREFIX
  ignore: [etcd, grpc, internal, otlp]
