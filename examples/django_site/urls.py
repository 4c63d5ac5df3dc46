# urls.py
from datetime import timedelta

from django.http import HttpResponse
from django.urls import path
from django.utils import timezone
from mails.tasks import send, send_invoice


def sign_up(request):
    address = request.POST["address"]
    send.enqueue("Welcome", address)
    send.using(run_after=timezone.now() + timedelta(minutes=1)).enqueue("Tips", address)
    send_invoice.enqueue(address)
    return HttpResponse("Thank you!\n")


urlpatterns = [path("sign-up", sign_up)]
