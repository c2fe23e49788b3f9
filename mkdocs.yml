# The website of the manual. Run scripts/docs, which copies the pages to docs_dir and derives the navigation from docs/README.md.
INHERIT: build/docs/navigation.yml
site_name: Mycorrizal
docs_dir: build/docs/source
site_dir: build/docs/site
use_directory_urls: false
strict: true

theme:
  name: material
  font: false # The site loads nothing from other hosts.
  palette:
    primary: teal
  features:
    - navigation.sections
    - navigation.top
    - search.highlight

plugins:
  - search:
      separator: '[\s\-:(),]+' # A search for incr finds septum:incr().

markdown_extensions:
  - tables
  - pymdownx.highlight
  - pymdownx.superfences:
      custom_fences:
        - name: mermaid
          class: diagram # With the class "mermaid", the theme would load the library from another host.
          format: !!python/name:pymdownx.superfences.fence_div_format
  - toc:
      permalink: true
      # The same anchors as on GitHub, so that one link works in both places.
      slugify: !!python/object/apply:pymdownx.slugs.slugify
        kwds:
          case: lower
