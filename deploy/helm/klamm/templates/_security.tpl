{{- /* What security.adminSecretName turns on: TLS, logins and ACLs at all ports for clients. */}}

{{- /* Adds those to the settings of the nodes. Its argument is the dictionary of settings, which it changes. */}}
{{- define "klamm.addSecurity" -}}
{{- $protocols := list "KAFKA:SASL_SSL" "GRPC:SASL_SSL" -}}
{{- range get . "listener.security.protocol.map" | upper | nospace | splitList "," | compact -}}
{{- if and (regexMatch "^(KAFKA|GRPC):" .) (not (has . $protocols)) -}}
{{- fail (printf "settings: take %s out of listener.security.protocol.map, because security.adminSecretName gives that listener SASL_SSL" .) -}}
{{- end -}}
{{- $protocols = append $protocols . -}}
{{- end -}}
{{- $_ := set . "listener.security.protocol.map" (uniq $protocols | join ",") -}}

{{- $mechanisms := get . "listener.name.grpc.sasl.enabled.mechanisms" | default (get . "sasl.enabled.mechanisms") -}}
{{- if and $mechanisms (not (contains "SCRAM-SHA-512" $mechanisms)) -}}
{{- fail "settings: add SCRAM-SHA-512 to sasl.enabled.mechanisms, because the user admin logs in with it" -}}
{{- end -}}

{{- if not (include "klamm.hasKeyStore" (dict "settings" . "listener" "kafka")) -}}
{{- $_ := set . "listener.name.kafka.ssl.keystore.location" "/etc/kafka/node/node.pem" -}}
{{- end -}}
{{- /* A key store for all listeners does not replace this one, because the chart's own clients trust only its authority. */ -}}
{{- if not (hasKey . "listener.name.grpc.ssl.keystore.location") -}}
{{- $_ := set . "listener.name.grpc.ssl.keystore.location" "/etc/kafka/node/node.pem" -}}
{{- end -}}

{{- $authorizer := get . "authorizer.class.name" | default "org.apache.kafka.metadata.authorizer.StandardAuthorizer" -}}
{{- $_ := set . "authorizer.class.name" $authorizer -}}
{{- $superUsers := get . "super.users" | splitList ";" | compact -}}
{{- $_ := set . "super.users" (prepend $superUsers "User:admin" | uniq | join ";") -}}
{{- $_ := set . "config.strict.enable" (get . "config.strict.enable" | default "true") -}}
{{- end }}

{{- /* Not empty if a listener has a key store. Its argument has the `settings`, and the `listener` in lower case. */}}
{{- define "klamm.hasKeyStore" -}}
{{- $pattern := printf "(^| )(listener.name.%s.)?ssl.keystore.(location|key)( |$)" .listener -}}
{{- if regexMatch $pattern (keys .settings | join " ") }}true{{ end -}}
{{- end }}

{{- /* Not empty if clients outside need TLS and a login, and may do only what ACLs allow. */}}
{{- define "klamm.isExternalSecure" -}}
{{- $settings := include "klamm.settings" . | fromYaml -}}
{{- $protocol := include "klamm.externalProtocol" . -}}
{{- $clientAuth := get $settings "listener.name.external.ssl.client.auth" | default (get $settings "ssl.client.auth") -}}
{{- $hasLogin := or (eq $protocol "SASL_SSL") (and (eq $protocol "SSL") (eq (lower $clientAuth) "required")) -}}
{{- if and (.Values.security).adminSecretName $hasLogin }}true{{ end -}}
{{- end }}

{{- define "klamm.refuseInsecure" -}}
{{- $secret := (.Values.security).adminSecretName -}}
{{- $wasSecure := lookup "v1" "ConfigMap" .Release.Namespace (printf "%s-client" (include "klamm.name" .)) -}}
{{- if eq (toString .Values.allowInsecure) "true" -}}
{{- else if and $wasSecure (not $secret) -}}
{{- fail "this cluster has TLS, logins and ACLs, and these values would turn them off. Set security.adminSecretName as before, or confirm with allowInsecure=true" -}}
{{- else if and .Values.external.type (not $secret) -}}
{{- fail "external.type opens the cluster to clients outside, and without ACLs each of them could delete everything. Set security.adminSecretName, as \"Secure the cluster\" in docs/operations/kubernetes.md shows, or accept that with allowInsecure=true" -}}
{{- else if and .Values.external.type (not (include "klamm.isExternalSecure" .)) -}}
{{- fail "with this external.protocol, clients outside would lack TLS or a login. Use SASL_SSL, or SSL with listener.name.external.ssl.client.auth=required in settings, or accept that with allowInsecure=true" -}}
{{- end -}}
{{- end }}

{{- /* The volume for /etc/kafka/admin. Kubernetes updates it when the password in the secret changes. */}}
{{- define "klamm.adminVolume" -}}
- name: admin
  projected:
    defaultMode: 0440
    sources:
      - configMap:
          name: {{ include "klamm.name" . }}-client
      - secret:
          name: {{ (.Values.security).adminSecretName }}
          items:
            - key: password
              path: password
{{- end }}

{{- /* The volume with which a client trusts the nodes. It has none of the private keys in that secret. */}}
{{- define "klamm.authorityVolume" -}}
- name: authority
  secret:
    secretName: {{ .Values.certificates.secretName | default (printf "%s-authority" (include "klamm.name" .)) }}
    items:
      - key: ca.pem
        path: ca.pem
{{- end }}
