{{- /* The definitions are templates, not `crds/`, which Helm never upgrades. They outlive the release: with them all objects would go. */}}
{{- if .Values.crds.install }}
{{- range $path, $_ := .Files.Glob "files/crds/*.yaml" }}
{{- $definition := $.Files.Get $path | fromYaml }}
{{- $kept := dict "helm.sh/resource-policy" "keep" "thermocline.dev/chart-version" $.Chart.Version }}
{{- $_ := set $definition.metadata "annotations" (merge $kept ($definition.metadata.annotations | default dict)) }}
{{- /* One of a newer chart stays: an older one would take fields out of the objects that are there. */}}
{{- $installed := lookup "apiextensions.k8s.io/v1" "CustomResourceDefinition" "" $definition.metadata.name }}
{{- $version := dig "metadata" "annotations" "thermocline.dev/chart-version" "0.0.0-0" $installed }}
{{- if ge ((semver $.Chart.Version).Compare (semver $version)) 0 }}
---
{{ toYaml $definition }}
{{- end }}
{{- end }}
{{- end }}
