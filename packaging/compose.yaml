# Three members of synod-etcd on one machine, for a trial. Clients reach them at 127.0.0.1:2379, 22379 and 32379.
name: synod-etcd

x-member: &member
  image: ${IMAGE:?set IMAGE to the image of synod-etcd}
  restart: unless-stopped
  user: "65532:65532"
  read_only: true
  cap_drop: [ALL]

x-settings: &settings
  ETCD_DATA_DIR: /var/lib/etcd/data
  ETCD_LISTEN_CLIENT_URLS: http://0.0.0.0:2379
  ETCD_LISTEN_PEER_URLS: http://0.0.0.0:2380
  ETCD_INITIAL_CLUSTER: etcd-1=http://etcd-1:2380,etcd-2=http://etcd-2:2380,etcd-3=http://etcd-3:2380

services:
  etcd-1:
    <<: *member
    environment:
      <<: *settings
      ETCD_NAME: etcd-1
      ETCD_ADVERTISE_CLIENT_URLS: http://127.0.0.1:2379
    ports: ["127.0.0.1:2379:2379"]
    volumes: ["etcd-1:/var/lib/etcd"]
  etcd-2:
    <<: *member
    environment:
      <<: *settings
      ETCD_NAME: etcd-2
      ETCD_ADVERTISE_CLIENT_URLS: http://127.0.0.1:22379
    ports: ["127.0.0.1:22379:2379"]
    volumes: ["etcd-2:/var/lib/etcd"]
  etcd-3:
    <<: *member
    environment:
      <<: *settings
      ETCD_NAME: etcd-3
      ETCD_ADVERTISE_CLIENT_URLS: http://127.0.0.1:32379
    ports: ["127.0.0.1:32379:2379"]
    volumes: ["etcd-3:/var/lib/etcd"]

volumes:
  etcd-1:
  etcd-2:
  etcd-3:
