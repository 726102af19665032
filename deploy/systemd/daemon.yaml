# The settings of ipfs-kit.service. After a change: systemctl restart ipfs-kit

monitor:
  address: 127.0.0.1:9464

# To be a member of a cluster. The secret decides the role; the user ipfs-kit must be able to read it.
#cluster:
#  secret_file: /etc/ipfs_kit/cluster.secret
#  join: [master1.example:4001, master2.example:4001, master3.example:4001]
#  expect: 3
