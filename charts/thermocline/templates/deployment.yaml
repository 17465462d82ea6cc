apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ include "thermocline.name" . }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "thermocline.labels" . | nindent 4 }}
spec:
  replicas: {{ .Values.replicas }}
  selector:
    matchLabels: {{- include "thermocline.selector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "thermocline.selector" . | nindent 8 }}
        {{- with .Values.podLabels }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      {{- with .Values.podAnnotations }}
      annotations: {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      serviceAccountName: {{ include "thermocline.account" . }}
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ . }}
      {{- end }}
      securityContext: {{- include "thermocline.podSecurityContext" . | nindent 8 }}
      containers:
        - name: operator
          image: {{ include "thermocline.image" . }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          command: [/bin/thermocline-operator]
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: POD_NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - name: THERMOCLINE_OPERATOR_LEASE
              value: {{ include "thermocline.name" . }}
            - name: THERMOCLINE_NODE_IMAGE
              value: "{{ .Values.image.repository }}:{version}"
            - name: THERMOCLINE_LOG
              value: {{ .Values.log | quote }}
            # With a glibc arena for each thread, two backups can exceed the default memory limit.
            - name: MALLOC_ARENA_MAX
              value: "1"
            - name: THERMOCLINE_SCRATCH_RESERVE_PERCENT
              value: {{ dig "reservePercent" 15 (.Values.scratch | default dict) | quote }}
            {{- if eq .Values.scope.kind "Namespace" }}
            - name: THERMOCLINE_OPERATOR_NAMESPACE
              value: {{ include "thermocline.namespace" . }}
            {{- end }}
            {{- with (.Values.webIdentity).repositories }}
            - name: THERMOCLINE_WEB_IDENTITY_REPOSITORIES
              value: {{ toJson . | quote }}
            {{- end }}
            {{- with .Values.extraEnvs }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            - {name: http, containerPort: 8080}
          livenessProbe:
            httpGet: {path: /healthz, port: http}
            periodSeconds: 10
            timeoutSeconds: 5
          readinessProbe:
            httpGet: {path: /readyz, port: http}
            periodSeconds: 2
            timeoutSeconds: 5
          resources: {{- toYaml .Values.resources | nindent 12 }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: scratch, mountPath: /tmp}
            {{- if .Values.backupClaim }}
            - {name: backups, mountPath: /backups}
            {{- end }}
      volumes:
        # Backups and restores sort changes here.
        - name: scratch
          {{- with (.Values.scratch).volume }}
          {{- toYaml . | nindent 10 }}
          {{- else }}
          emptyDir: {}
          {{- end }}
      {{- with .Values.backupClaim }}
        - name: backups
          persistentVolumeClaim: {claimName: {{ . | quote }}}
      {{- end }}
      {{- with .Values.nodeSelector }}
      nodeSelector: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.tolerations }}
      tolerations: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.affinity }}
      affinity: {{- toYaml . | nindent 8 }}
      {{- else }}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {{- include "thermocline.selector" . | nindent 14 }}
      {{- end }}
