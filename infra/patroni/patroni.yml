# A node of the home eu, with Patroni and etcd: docs/operate/patroni.md. The other nodes are pg2 and pg3; only `name` and the node's own addresses differ.
scope: eu
name: pg1

restapi:
  listen: 0.0.0.0:8008
  connect_address: pg1.eu.example.net:8008

etcd3:
  hosts: etcd1.eu.example.net:2379,etcd2.eu.example.net:2379,etcd3.eu.example.net:2379

bootstrap:
  # Read once, when the first node starts. Later: patronictl edit-config
  dcs:
    ttl: 20                         # s until a silent primary is replaced
    loop_wait: 3
    retry_timeout: 5
    primary_start_timeout: 0        # one that crashed is replaced rather than waited for
    synchronous_mode: true          # only who has every acknowledged claim is promoted
    synchronous_mode_strict: true   # without a standby nothing is acknowledged
    synchronous_node_count: 2
    failsafe_mode: true             # etcd may be away
    postgresql:
      use_pg_rewind: true
      parameters:
        synchronous_commit: "on"
        max_connections: 200
        # ssl: "on"                 # with a certificate that names the node, and the name that HAProxy is known by
        # ssl_cert_file: /etc/postgresql/server.crt
        # ssl_key_file: /etc/postgresql/server.key
  initdb:
    - encoding: UTF8
    - locale: C
    - data-checksums

postgresql:
  listen: 0.0.0.0:5432
  connect_address: pg1.eu.example.net:5432
  data_dir: /var/lib/postgresql/15/eu
  bin_dir: /usr/lib/postgresql/15/bin
  pgpass: /var/lib/postgresql/eu.pgpass
  remove_data_directory_on_rewind_failure: true
  authentication:
    superuser: {username: postgres, password: SUPERUSER_PASSWORD}
    replication: {username: replicator, password: REPLICATOR_PASSWORD}
    rewind: {username: rewinder, password: REWINDER_PASSWORD}
  pg_hba:
    - hostssl all all 10.0.0.0/8 scram-sha-256
    - hostssl replication replicator 10.0.0.0/8 scram-sha-256
