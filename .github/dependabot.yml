version: 2
updates:
  - package-ecosystem: npm
    directory: /
    schedule:
      interval: weekly
    # Delay updates, because most malicious releases are withdrawn within a few days.
    cooldown:
      default-days: 7
    groups:
      # A dependency belongs to the first group that matches.
      libp2p:
        patterns: ["libp2p", "@libp2p/*", "@chainsafe/*", "@multiformats/*"]
      opentelemetry:
        patterns: ["@opentelemetry/*"]
      tools:
        dependency-type: development
      libraries:
        dependency-type: production
        update-types: [minor, patch]
    ignore:
      # The maintainers decide when to move to a new major version of Node. blake3 is used only as a fallback.
      - dependency-name: "@types/node"
        update-types: ["version-update:semver-major"]
      - dependency-name: blake3
        update-types: ["version-update:semver-major"]
  - package-ecosystem: npm
    directory: /site
    schedule:
      interval: monthly
    cooldown:
      default-days: 7
  - package-ecosystem: github-actions
    directory: /
    schedule:
      interval: monthly
