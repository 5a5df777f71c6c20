"""Sphinx's settings for the API reference of the Python client. index.rst is its only page."""

project = "Ticketing for Python"
extensions = ["sphinx.ext.autodoc"]
default_role = "py:obj"
add_module_names = False
autodoc_member_order = "bysource"
autodoc_default_options = {"members": True, "undoc-members": True}
python_maximum_signature_line_length = 100
html_copy_source = False
html_show_copyright = False
html_sidebars = {"**": ["searchfield.html", "localtoc.html"]}
html_theme_options = {"page_width": "1200px", "sidebar_width": "300px", "body_max_width": "none"}
