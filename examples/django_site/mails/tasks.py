# mails/tasks.py
from django.core.mail import send_mail
from django.tasks import task


@task
def send(subject, address):
    send_mail(subject, "Hello!", "site@example.org", [address])


@task(takes_context=True)
def send_invoice(context, address):
    if context.attempt <= 2:
        raise ConnectionError("the billing service is down")
    send.call("Invoice", address)
