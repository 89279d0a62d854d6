# `sarsen server --help` lists every key. After a change, run
# `sarsen check config /etc/sarsen/sarsen.yaml` and `systemctl restart sarsen`.

# The service may write only here. Allow another folder with ReadWritePaths= in `systemctl edit sarsen`.
data_dir: /var/lib/sarsen

# Without this, samples are kept for ever.
# retention: 90d

# Set up credentials before you listen beyond this machine.
# http_listen: 127.0.0.1:7420

# To join a cluster, set these before the first start. The token is in /var/lib/sarsen/join-token on every member.
# cluster_listen: 10.0.0.2:7421
# join: 10.0.0.1:7421
# join_token: COPY-THE-TOKEN-HERE
# zone: b
