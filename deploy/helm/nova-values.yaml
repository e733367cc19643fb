# Values for the "nova" chart that make nova-compute also read the settings in the ConfigMap from quarry.yaml.
pod:
  etcSources:
    nova_compute:
      - configMap: { name: quarry-nova }
