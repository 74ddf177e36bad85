# The environment and the command of the service "etcd" in the compose file of Milvus standalone.
export ETCD_AUTO_COMPACTION_MODE=revision
export ETCD_AUTO_COMPACTION_RETENTION=1000
export ETCD_QUOTA_BACKEND_BYTES=4294967296
export ETCD_SNAPSHOT_COUNT=50000
exec etcd -advertise-client-urls=http://etcd:2379 -listen-client-urls http://0.0.0.0:2379 --data-dir /etcd
