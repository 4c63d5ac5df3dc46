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

{{- if eq (get . "authorizer.class.name") "none" -}}
{{- fail "settings: take out authorizer.class.name, because security.adminSecretName turns ACLs on" -}}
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

{{- define "klamm.allowsInsecure" -}}
{{- if eq (toString .Values.allowInsecure) "true" }}true{{ end -}}
{{- end }}

{{- /* Says how clients outside could do more than ACLs allow them, although security.adminSecretName is set. It is empty
if they cannot. A switch from a config provider or a variable is unknown here, so it counts as insecure. */}}
{{- define "klamm.externalOpening" -}}
{{- $settings := include "klamm.settings" . | fromYaml -}}
{{- $protocol := include "klamm.externalProtocol" . -}}

{{- $hasLogin := has $protocol (list "SASL_SSL" "SSL") -}}
{{- if eq $protocol "SSL" -}}
{{- range $listener := list "external" (ternary "external" "grpc_external" (empty (include "klamm.hasExternalGrpc" .))) -}}
{{- $clientAuth := dig (printf "listener.name.%s.ssl.client.auth" $listener) (get $settings "ssl.client.auth") $settings -}}
{{- if ne (lower $clientAuth) "required" }}{{ $hasLogin = false }}{{ end -}}
{{- end -}}
{{- end -}}

{{- $decisive := list "ALLOW_EVERYONE_IF_NO_ACL_FOUND" "AUTHORIZER_CLASS_NAME" "SUPER_USERS" "LISTENERS" "LISTENER_SECURITY_PROTOCOL_MAP" -}}
{{- if eq $protocol "SSL" -}}
{{- $decisive = append $decisive "(LISTENER_NAME_(GRPC_+)?EXTERNAL_)?SSL_CLIENT_AUTH" -}}
{{- end -}}
{{- $variable := "" -}}
{{- range .Values.extraEnv -}}
{{- if regexMatch (printf "(?i)^KAFKA_(CFG_)?(%s)$" (join "|" $decisive)) (replace "." "_" .name) }}{{ $variable = .name }}{{ end -}}
{{- end -}}

{{- if not $hasLogin -}}
with this external.protocol, clients outside would lack TLS or a login. Use SASL_SSL, or SSL with listener.name.external.ssl.client.auth=required in settings and no other value for grpc_external
{{- else if not (has (get $settings "allow.everyone.if.no.acl.found" | lower) (list "" "false")) -}}
with allow.everyone.if.no.acl.found, any user outside could change the password of admin. Take it out of settings
{{- else if not (regexMatch `^[\w.]+$` (get $settings "authorizer.class.name")) -}}
this authorizer.class.name may turn ACLs off for clients outside. Take it out of settings
{{- else if regexMatch `User:ANONYMOUS\s*(;|$)` (get $settings "super.users") -}}
with User:ANONYMOUS in super.users, a client without a name could do everything. Take it out of settings
{{- else if $variable -}}
the variable {{ $variable }} replaces a setting that protects the cluster from clients outside. Move it from extraEnv to settings
{{- end -}}
{{- end }}

{{- define "klamm.refuseInsecure" -}}
{{- $secret := (.Values.security).adminSecretName -}}
{{- $wasSecure := lookup "v1" "ConfigMap" .Release.Namespace (printf "%s-client" (include "klamm.name" .)) -}}
{{- if include "klamm.allowsInsecure" . -}}
{{- else if and $wasSecure (not $secret) -}}
{{- fail "this cluster has TLS, logins and ACLs, and these values would turn them off. Set security.adminSecretName as before, or confirm with allowInsecure=true" -}}
{{- else if and .Values.external.type (not $secret) -}}
{{- fail "external.type opens the cluster to clients outside, and without ACLs each of them could delete everything. Set security.adminSecretName, as \"Secure the cluster\" in docs/operations/kubernetes.md shows, or accept that with allowInsecure=true" -}}
{{- else if and .Values.external.type (include "klamm.externalOpening" .) -}}
{{- fail (printf "%s, or accept that with allowInsecure=true" (include "klamm.externalOpening" .)) -}}
{{- end -}}
{{- if not (or $secret (eq (toString (.Values.security).open) "true")) -}}
{{- fail "set security.adminSecretName to turn on TLS, logins and ACLs, as docs/operations/kubernetes.md shows. For a cluster in which every pod can read and delete everything, set security.open=true" -}}
{{- end -}}
{{- end }}

{{- /* The name of the secret with the token for the metrics. It is empty if they need none. */}}
{{- define "klamm.metricsSecret" -}}
{{- if hasKey (include "klamm.settings" . | fromYaml) "metrics.token.file" -}}
{{- $name := .Values.metricsSecretName | default (printf "%s-metrics" (include "klamm.name" .)) -}}
{{- include "klamm.text" (list "metricsSecretName" $name) | trimAll "\"" -}}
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
          name: {{ include "klamm.text" (list "security.adminSecretName" .Values.security.adminSecretName) }}
          items:
            - key: password
              path: password
{{- end }}

{{- /* The volume with which a client trusts the nodes. It has none of the private keys in that secret. */}}
{{- define "klamm.authorityVolume" -}}
- name: authority
  secret:
    secretName: {{ .Values.certificates.secretName | default (printf "%s-authority" (include "klamm.name" .)) | quote }}
    items:
      - key: ca.pem
        path: ca.pem
{{- end }}
