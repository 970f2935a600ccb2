def post_fork(_server, _worker):
    import flask_site

    flask_site.start_candidate()
