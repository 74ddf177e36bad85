# The site of the documentation. `./dev docs` builds it; packaging/README.md says how it works.
site_name: kvd
site_description: A replicated key-value store that speaks the etcd v3 API
copyright: Apache License 2.0
site_dir: build/site
use_directory_urls: false

# The hooks add the pages from their places in the repository, and take the navigation from docs/README.md.
docs_dir: packaging/site/assets
hooks: [packaging/site/hooks.py]
watch: [README.md, docs, client/examples, client/cpp/include]

strict: true
validation:
  links: {absolute_links: warn, anchors: warn, unrecognized_links: warn}
  nav: {omitted_files: ignore}

theme:
  name: material
  font: false  # The theme would load its fonts from Google.
  logo: server/ops/console/page/icon.svg
  favicon: server/ops/console/page/icon.svg
  features: [content.code.copy, content.tabs.link, navigation.footer, search.highlight, toc.follow]
  palette:
    - media: "(prefers-color-scheme: light)"
      scheme: default
      primary: white
      toggle: {icon: material/weather-night, name: Use dark colours}
    - media: "(prefers-color-scheme: dark)"
      scheme: slate
      primary: black
      toggle: {icon: material/weather-sunny, name: Use light colours}
extra_css: [site.css]

markdown_extensions:
  - sane_lists
  - pymdownx.highlight
  - pymdownx.superfences
  - pymdownx.tabbed: {alternate_style: true}
  - toc:
      permalink: true
      slugify: !!python/object/apply:pymdownx.slugs.slugify {kwds: {case: lower}}  # The same anchors as on GitHub.
