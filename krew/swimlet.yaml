# The krew manifest. `.ci/krew` fills in the version and the checksums, and drops platforms without a binary.
# It relies on the blank line before each platform.
apiVersion: krew.googlecontainertools.github.com/v1alpha2
kind: Plugin
metadata:
  name: swimlet
spec:
  version: v@VERSION@
  homepage: https://repository.example/swimlet
  shortDescription: Inspect swimlet's node failure detection
  description: |
    Shows the state of a swimlet installation, explains why a node was or was
    not marked as failed, checks the installation, and serves a status page.
  caveats: |
    swimlet must be installed in the cluster. Users other than cluster admins
    need the swimlet-cli roles; `kubectl swimlet doctor` lists what is missing.
  platforms:

    - selector:
        matchLabels: { os: linux, arch: amd64 }
      uri: https://repository.example/swimlet/releases/download/v@VERSION@/swimlet-@VERSION@-krew-linux-amd64.tar.gz
      sha256: "@SHA256 linux-amd64@"
      bin: swimlet

    - selector:
        matchLabels: { os: linux, arch: arm64 }
      uri: https://repository.example/swimlet/releases/download/v@VERSION@/swimlet-@VERSION@-krew-linux-arm64.tar.gz
      sha256: "@SHA256 linux-arm64@"
      bin: swimlet

    - selector:
        matchLabels: { os: darwin, arch: amd64 }
      uri: https://repository.example/swimlet/releases/download/v@VERSION@/swimlet-@VERSION@-krew-darwin-amd64.tar.gz
      sha256: "@SHA256 darwin-amd64@"
      bin: swimlet

    - selector:
        matchLabels: { os: darwin, arch: arm64 }
      uri: https://repository.example/swimlet/releases/download/v@VERSION@/swimlet-@VERSION@-krew-darwin-arm64.tar.gz
      sha256: "@SHA256 darwin-arm64@"
      bin: swimlet

    - selector:
        matchLabels: { os: windows, arch: amd64 }
      uri: https://repository.example/swimlet/releases/download/v@VERSION@/swimlet-@VERSION@-krew-windows-amd64.tar.gz
      sha256: "@SHA256 windows-amd64@"
      bin: swimlet.exe
