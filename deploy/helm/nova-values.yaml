# Values for the chart "nova": nova-compute also reads the settings in the ConfigMap of quarry.yaml.
pod:
  etcSources:
    nova_compute:
      - configMap: { name: quarry-nova }
