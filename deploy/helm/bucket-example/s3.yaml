# An S3 server, SeaweedFS, for trying out a bucket. It has one volume, so it is no safe place for a backup.
apiVersion: v1
kind: Service
metadata:
  name: s3
spec:
  selector: {app.kubernetes.io/name: s3}
  ports:
    - port: 8333
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: s3
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: s3}
  policyTypes: [Ingress]
  ingress:
    - ports:
        - port: 8333
      from:
        - podSelector:
            matchLabels: {app.kubernetes.io/name: klamm}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: s3
spec:
  serviceName: s3
  selector:
    matchLabels: {app.kubernetes.io/name: s3}
  template:
    metadata:
      labels: {app.kubernetes.io/name: s3}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 1000
        fsGroup: 1000
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: s3
          image: chrislusf/seaweedfs:4.18
          # Without keys, SeaweedFS would let everybody in. Its other parts ask for none, so they listen on loopback.
          command:
            - sh
            - -ec
            - |
              set -a
              . /etc/bucket/keys
              exec weed -logtostderr server -dir=/data -ip=127.0.0.1 -master.peers=none -master.telemetry=false \
                -master.volumeSizeLimitMB=1024 -volume.max=0 -s3 -s3.ip.bind=0.0.0.0 -s3.port.iceberg=0 \
                -s3.cert.file=/etc/s3/s3.pem -s3.key.file=/etc/s3/s3.pem
          env:
            - name: WEED_MASTER_VOLUME_GROWTH_COPY_1 # with more, one of the first puts can take 13 seconds
              value: "1"
          readinessProbe:
            tcpSocket:
              port: 8333
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop: [ALL]
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: keys, mountPath: /etc/bucket}
            - {name: certificate, mountPath: /etc/s3}
      volumes:
        - name: keys
          secret: {secretName: bucket, defaultMode: 0440}
        - name: certificate
          secret: {secretName: s3-certificate, defaultMode: 0440}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 100Gi
