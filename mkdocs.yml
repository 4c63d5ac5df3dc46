# `make docs` builds the site in build/site, and `make docs SERVE=1` shows it while you write.
site_name: Klamm
site_description: A replicated, partitioned log in Python that speaks Kafka's protocol
site_dir: build/site
strict: true
validation:
  omitted_files: warn
  absolute_links: warn
  unrecognized_links: warn
  anchors: warn
exclude_docs: |
  *.py
  __pycache__/
hooks: [docs/site/hooks.py]
watch: [examples]
extra_css: [site/style.css]

theme:
  name: material
  font: false  # no requests to Google
  logo: assets/icon.svg  # docs/site/hooks.py takes it from the console
  favicon: assets/icon.svg
  features: [navigation.tabs, navigation.tabs.sticky, navigation.footer, content.code.copy, toc.follow]
  palette:
    - media: "(prefers-color-scheme: light)"
      scheme: default
      primary: custom  # the colors are in docs/site/style.css
      accent: custom
      toggle: { icon: material/weather-night, name: Switch to dark mode }
    - media: "(prefers-color-scheme: dark)"
      scheme: slate
      primary: custom
      accent: custom
      toggle: { icon: material/weather-sunny, name: Switch to light mode }

markdown_extensions:
  - attr_list
  - pymdownx.highlight: { line_spans: __span }  # site/style.css marks the lines that wrap
  - pymdownx.superfences:
      custom_fences:
        - { name: mermaid, class: mermaid, format: !!python/name:pymdownx.superfences.fence_code_format "" }
  - toc:
      permalink: true
      slugify: !!python/object/apply:pymdownx.slugs.slugify { kwds: { case: lower } }  # GitHub's anchors

plugins:
  - search:
      separator: '[\s\-,:!=\[\]()"`/]+|\.(?!\d)'

# Every page in docs/ must be listed here.
nav:
  - Home: index.md
  - Install: install.md
  - Tutorials:
      - tutorials/first-cluster.md
      - tutorials/test-a-service.md
      - tutorials/learn-replication.md
      - Examples: repository/examples/README.md
  - How-to guides:
      - Basics:
          - use/producers.md
          - use/consumers.md
          - use/recipes.md
          - use/transactions.md
          - use/retention.md
          - use/command-line.md
          - use/console.md
          - use/typed-events.md
          - use/schemas.md
          - use/grpc.md
      - Write a service:
          - use/service.md
          - use/service-failures.md
          - use/web-servers.md
      - Test a program:
          - testing/index.md
          - testing/faults.md
          - testing/existing-suites.md
          - testing/queues.md
          - testing/schemas.md
          - testing/buckets.md
          - testing/client-warnings.md
          - testing/explorer.md
      - Run background jobs:
          - use/queues.md
          - use/delays.md
          - use/django.md
          - use/celery.md
          - use/dramatiq.md
      - DataFrames and tables:
          - use/dataframes.md
          - use/iceberg.md
          - use/change-data.md
      - Deploy a cluster:
          - operations/index.md
          - operations/containers.md
          - operations/kubernetes.md
          - operations/monitoring.md
          - operations/registry.md
          - operations/object-storage.md
      - Secure a cluster:
          - security/index.md
          - security/access.md
          - security/passwords.md
          - security/memory.md
      - Maintain a cluster:
          - operations/troubleshooting.md
          - operations/upgrades.md
          - operations/nodes.md
          - operations/dynamic-settings.md
          - operations/disks.md
          - operations/scaling.md
          - operations/network-faults.md
      - Back up and recover:
          - operations/disaster-recovery.md
          - operations/backups.md
          - operations/standby.md
      - Move from Kafka: operations/migration.md
  - Reference:
      - Commands and API:  # docs/site/hooks.py adds the generated pages below each of these
          - reference/commands.md
          - reference/tools.md
          - reference/sdk.md
          - reference/services.md
          - reference/typed-events.md
          - reference/queues.md
          - reference/tables.md
          - reference/django.md
          - reference/test-kit.md
          - reference/registry-api.md
      - Settings:
          - reference/configuration.md
          - reference/kafka-settings.md
          - reference/permissions.md
      - Operations:
          - reference/problems.md
          - reference/metrics.md
          - reference/deployment.md
          - reference/backup-details.md
          - reference/after-a-restore.md
      - Compatibility:
          - reference/compatibility.md
          - reference/known-problems.md
          - reference/kafka-differences.md
          - reference/schema-compatibility.md
          - reference/debezium.md
      - Changelog: repository/CHANGELOG.md
      - reference/older-builds.md
  - Explanation:
      - internals/durability.md
      - internals/failure-detection.md
      - internals/performance.md
      - internals/glossary.md
  - Contributing:
      - contributing/architecture.md
      - contributing/recipes.md
      - contributing/tests.md
      - contributing/rules.md
      - contributing/simulator.md
      - contributing/access-by-request.md
      - contributing/compatibility.md
      - contributing/dependencies.md
      - contributing/manual.md
      - contributing/releases.md
