# A patch for kubeadm's static pod of etcd. Give kubeadm this folder at `init`, `join` and each `upgrade`:
# as --patches, or as patches.directory in its file.
spec:
  containers:
    - name: etcd
      # Put the name of your registry before it.
      image: synod-etcd:0.1.4
